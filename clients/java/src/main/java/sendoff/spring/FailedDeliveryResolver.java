package sendoff.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.web.servlet.HandlerExceptionResolver;
import org.springframework.web.servlet.ModelAndView;

/**
 * Makes 500 the default status of a delivery whose controller throws. Spring MVC would answer 200 if an exception handler sets no
 * status, or if it takes a dropped connection to another service for a departed client. Spring Boot provides this bean.
 */
@Order(Ordered.HIGHEST_PRECEDENCE)
public final class FailedDeliveryResolver implements HandlerExceptionResolver {
    @Override
    public ModelAndView resolveException(HttpServletRequest request, HttpServletResponse response, Object handler, Exception error) {
        if (request.getHeader("sendoff-id") == null) return null;
        response.setStatus(HttpServletResponse.SC_INTERNAL_SERVER_ERROR);
        System.getLogger("sendoff").log(System.Logger.Level.ERROR, "a delivery failed", error); // Spring may log nothing.
        return null;
    }
}
